<?xml version="1.0" encoding="UTF-8"?>
<oval_results xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xmlns:oval="http://oval.mitre.org/XMLSchema/oval-common-5" xmlns="http://oval.mitre.org/XMLSchema/oval-results-5" xsi:schemaLocation="http://oval.mitre.org/XMLSchema/oval-results-5 oval-results-schema.xsd http://oval.mitre.org/XMLSchema/oval-common-5 oval-common-schema.xsd">
  <generator>
    <oval:product_name>cpe:/a:open-scap:oscap</oval:product_name>
    <oval:product_version>1.3.7</oval:product_version>
    <oval:schema_version>5.11.2</oval:schema_version>
    <oval:timestamp>2026-12-26T07:34:29</oval:timestamp>
  </generator>
  <directives>
    <definition_true reported="true" content="full"/>
    <definition_false reported="true" content="full"/>
    <definition_unknown reported="true" content="full"/>
    <definition_error reported="true" content="full"/>
    <definition_not_evaluated reported="true" content="full"/>
    <definition_not_applicable reported="true" content="full"/>
  </directives>
  <oval_definitions xmlns:oval="http://oval.mitre.org/XMLSchema/oval-common-5" xmlns:unix-def="http://oval.mitre.org/XMLSchema/oval-definitions-5#unix" xmlns:ind-def="http://oval.mitre.org/XMLSchema/oval-definitions-5#independent" xmlns:lin-def="http://oval.mitre.org/XMLSchema/oval-definitions-5#linux" xmlns:win-def="http://oval.mitre.org/XMLSchema/oval-definitions-5#windows" xmlns:mac-def="http://oval.mitre.org/XMLSchema/oval-definitions-5#macos" xmlns="http://oval.mitre.org/XMLSchema/oval-definitions-5" xsi:schemaLocation="http://oval.mitre.org/XMLSchema/oval-definitions-5#unix unix-definitions-schema.xsd http://oval.mitre.org/XMLSchema/oval-definitions-5#independent independent-definitions-schema.xsd http://oval.mitre.org/XMLSchema/oval-definitions-5#unix unix-definitions-schema.xsd http://oval.mitre.org/XMLSchema/oval-definitions-5#linux linux-definitions-schema.xsd http://oval.mitre.org/XMLSchema/oval-definitions-5#windows windows-definitions-schema.xsd http://oval.mitre.org/XMLSchema/oval-definitions-5#macos macos-definitions-schema.xsd http://oval.mitre.org/XMLSchema/oval-definitions-5 oval-definitions-schema.xsd http://oval.mitre.org/XMLSchema/oval-common-5 oval-common-schema.xsd">
    <generator>
      <oval:schema_version>5.11.2</oval:schema_version>
      <oval:timestamp>2026-12-01T00:00:00</oval:timestamp>
    </generator>
    <definitions>
      <definition id="oval:x:def:3" version="1" class="vulnerability">
        <metadata>
          <title>not here</title>
          <reference source="CVE" ref_id="CVE-3"/>
          <description/>
        </metadata>
        <criteria>
          <criterion test_ref="oval:x:tst:3"/>
        </criteria>
      </definition>
      <definition id="oval:x:def:2" version="1" class="vulnerability">
        <metadata>
          <title>no fix</title>
          <reference source="CVE" ref_id="CVE-2"/>
          <description/>
        </metadata>
        <criteria>
          <criterion test_ref="oval:x:tst:2"/>
        </criteria>
      </definition>
      <definition id="oval:x:def:1" version="1" class="vulnerability">
        <metadata>
          <title>fix</title>
          <reference source="CVE" ref_id="CVE-1"/>
          <description/>
        </metadata>
        <criteria operator="OR">
          <criterion test_ref="oval:x:tst:1"/>
          <criterion test_ref="oval:x:tst:3"/>
        </criteria>
      </definition>
    </definitions>
    <tests>
      <lin-def:dpkginfo_test id="oval:x:tst:3" version="1" check="at least one" comment="c">
        <lin-def:object object_ref="oval:x:obj:3"/>
        <lin-def:state state_ref="oval:x:ste:1"/>
      </lin-def:dpkginfo_test>
      <lin-def:dpkginfo_test id="oval:x:tst:2" version="1" check="at least one" comment="c">
        <lin-def:object object_ref="oval:x:obj:2"/>
      </lin-def:dpkginfo_test>
      <lin-def:dpkginfo_test id="oval:x:tst:1" version="1" check="at least one" comment="c">
        <lin-def:object object_ref="oval:x:obj:1"/>
        <lin-def:state state_ref="oval:x:ste:1"/>
      </lin-def:dpkginfo_test>
    </tests>
    <objects>
      <lin-def:dpkginfo_object id="oval:x:obj:3" version="1">
        <lin-def:name>absent</lin-def:name>
      </lin-def:dpkginfo_object>
      <lin-def:dpkginfo_object id="oval:x:obj:2" version="1">
        <lin-def:name var_ref="oval:x:var:1" var_check="at least one"/>
      </lin-def:dpkginfo_object>
      <lin-def:dpkginfo_object id="oval:x:obj:1" version="1">
        <lin-def:name>libssl3</lin-def:name>
      </lin-def:dpkginfo_object>
    </objects>
    <states>
      <lin-def:dpkginfo_state id="oval:x:ste:1" version="1">
        <lin-def:evr operation="less than" datatype="debian_evr_string">0:9.0-1</lin-def:evr>
      </lin-def:dpkginfo_state>
    </states>
    <variables>
      <constant_variable id="oval:x:var:1" version="1" datatype="string" comment="c">
        <value>tar</value>
        <value>gzip</value>
      </constant_variable>
    </variables>
  </oval_definitions>
  <results>
    <system>
      <definitions>
        <definition definition_id="oval:x:def:3" result="false" version="1">
          <criteria operator="AND" result="false">
            <criterion test_ref="oval:x:tst:3" version="1" result="false"/>
          </criteria>
        </definition>
        <definition definition_id="oval:x:def:2" result="true" version="1">
          <criteria operator="AND" result="true">
            <criterion test_ref="oval:x:tst:2" version="1" result="true"/>
          </criteria>
        </definition>
        <definition definition_id="oval:x:def:1" result="true" version="1">
          <criteria operator="OR" result="true">
            <criterion test_ref="oval:x:tst:1" version="1" result="true"/>
            <criterion test_ref="oval:x:tst:3" version="1" result="false"/>
          </criteria>
        </definition>
      </definitions>
      <tests>
        <test test_id="oval:x:tst:1" version="1" check="at least one" result="true">
          <tested_item item_id="1046284" result="true"/>
        </test>
        <test test_id="oval:x:tst:2" version="1" check="at least one" result="true">
          <tested_item item_id="1046283" result="not evaluated"/>
          <tested_item item_id="1046282" result="not evaluated"/>
          <tested_variable variable_id="oval:x:var:1">tar</tested_variable>
          <tested_variable variable_id="oval:x:var:1">gzip</tested_variable>
        </test>
        <test test_id="oval:x:tst:3" version="1" check="at least one" result="false"/>
      </tests>
      <oval_system_characteristics xmlns:oval="http://oval.mitre.org/XMLSchema/oval-common-5" xmlns:unix-sys="http://oval.mitre.org/XMLSchema/oval-system-characteristics-5#unix" xmlns:ind-sys="http://oval.mitre.org/XMLSchema/oval-system-characteristics-5#independent" xmlns:lin-sys="http://oval.mitre.org/XMLSchema/oval-system-characteristics-5#linux" xmlns:win-sys="http://oval.mitre.org/XMLSchema/oval-system-characteristics-5#windows" xmlns="http://oval.mitre.org/XMLSchema/oval-system-characteristics-5" xsi:schemaLocation="http://oval.mitre.org/XMLSchema/oval-system-characteristics-5 oval-system-characteristics-schema.xsd http://oval.mitre.org/XMLSchema/oval-system-characteristics-5#independent independent-system-characteristics-schema.xsd http://oval.mitre.org/XMLSchema/oval-system-characteristics-5#unix unix-system-characteristics-schema.xsd http://oval.mitre.org/XMLSchema/oval-system-characteristics-5#linux linux-system-characteristics-schema.xsd http://oval.mitre.org/XMLSchema/oval-system-characteristics-5#windows windows-system-characteristics-schema.xsd http://oval.mitre.org/XMLSchema/oval-system-characteristics-5#macos macos-system-characteristics-schema.xsd http://oval.mitre.org/XMLSchema/oval-common-5 oval-common-schema.xsd">
        <generator>
          <oval:product_name>cpe:/a:open-scap:oscap</oval:product_name>
          <oval:schema_version>5.11.2</oval:schema_version>
          <oval:timestamp>2026-12-26T07:34:29</oval:timestamp>
        </generator>
        <collected_objects>
          <object id="oval:x:obj:1" version="1" flag="complete">
            <reference item_ref="1046284"/>
          </object>
          <object id="oval:x:obj:2" version="1" flag="complete">
            <variable_value variable_id="oval:x:var:1">tar</variable_value>
            <variable_value variable_id="oval:x:var:1">gzip</variable_value>
            <reference item_ref="1046283"/>
            <reference item_ref="1046282"/>
          </object>
          <object id="oval:x:obj:3" version="1" flag="does not exist"/>
        </collected_objects>
        <system_data>
          <lin-sys:dpkginfo_item id="1046284" status="exists">
            <lin-sys:name>libssl3</lin-sys:name>
            <lin-sys:arch>amd64</lin-sys:arch>
            <lin-sys:epoch>0</lin-sys:epoch>
            <lin-sys:release>1~deb12u2</lin-sys:release>
            <lin-sys:version>3.0.19</lin-sys:version>
            <lin-sys:evr datatype="debian_evr_string">0:3.0.19-1~deb12u2</lin-sys:evr>
          </lin-sys:dpkginfo_item>
          <lin-sys:dpkginfo_item id="1046283" status="exists">
            <lin-sys:name>gzip</lin-sys:name>
            <lin-sys:arch>amd64</lin-sys:arch>
            <lin-sys:epoch>0</lin-sys:epoch>
            <lin-sys:release>1</lin-sys:release>
            <lin-sys:version>1.12</lin-sys:version>
            <lin-sys:evr datatype="debian_evr_string">0:1.12-1</lin-sys:evr>
          </lin-sys:dpkginfo_item>
          <lin-sys:dpkginfo_item id="1046282" status="exists">
            <lin-sys:name>tar</lin-sys:name>
            <lin-sys:arch>amd64</lin-sys:arch>
            <lin-sys:epoch>0</lin-sys:epoch>
            <lin-sys:release>1.2+deb12u1</lin-sys:release>
            <lin-sys:version>1.34+dfsg</lin-sys:version>
            <lin-sys:evr datatype="debian_evr_string">0:1.34+dfsg-1.2+deb12u1</lin-sys:evr>
          </lin-sys:dpkginfo_item>
        </system_data>
      </oval_system_characteristics>
    </system>
  </results>
</oval_results>
